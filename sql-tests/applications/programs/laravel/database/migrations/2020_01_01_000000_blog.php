<?php
use Illuminate\Support\Facades\Schema;

return new class extends Illuminate\Database\Migrations\Migration {
    public function up()
    {
        Schema::create('posts', function ($table) {
            $table->id();
            $table->string('title', 20)->unique();
            $table->enum('state', ['draft', 'public'])->default('draft');
            $table->smallInteger('answers')->default(0)->comment('Counts the comments');
            $table->jsonb('meta');
            $table->timestampsTz();
            $table->softDeletes();
            $table->fullText('title');
        });
        Schema::create('comments', function ($table) {
            $table->id()->from(1000);
            $table->foreignId('post_id')->constrained()->cascadeOnDelete();
            $table->timestamps();
        });
        Schema::table('posts', fn ($table) => $table->string('title', 200)->change());
        Schema::table('posts', fn ($table) => $table->renameColumn('answers', 'replies'));
    }

    public function down()
    {
        Schema::drop('comments');
        Schema::drop('posts');
    }
};
